# Points a stack to another kubeconfig: VERB PROGRAM PROJECT STACK [KUBECONFIG]
case $0 in
  state) "$1" stack import --non-interactive --stack "$3" --cwd "$2" ;;
  config) "$1" config set --plaintext --non-interactive --stack "$3" --cwd "$2" kubernetes:kubeconfig "$4" ;;
  *) exit 2 ;;
esac
