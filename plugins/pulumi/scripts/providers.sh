# Gathers facts about the providers of a stack: VERB PROGRAM PROJECT STACK
program=$1
set -- stack export --non-interactive --stack "$3" --cwd "$2"
case $0 in
  home) printf '%s\n' "$HOME" ;;
  export) "$program" "$@" ;;
  mentions)
    # Says whether the decrypted state contains the line of the input, and prints neither.
    IFS= read -r wanted
    state=$("$program" "$@" --show-secrets) || exit
    case $state in *"$wanted"*) echo yes ;; *) echo no ;; esac
    ;;
  *) exit 2 ;;
esac
