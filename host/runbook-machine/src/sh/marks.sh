rb_note() { { printf '\n%s %s .\n' "${RB_M##*/}" "$*" >>"${RB_M%/*}/marks"; } 2>/dev/null; }
rb_start() {
RB_F=marks
rb_note start "$1" "$2" "$3" || return
RB_F=session RB_X=
{ read -r RB_X RB_Y <"${RB_M%/*}/session"; } 2>/dev/null
[ "$RB_X" != "$4" ] || return 0
rb_note refused
return 1
}
rb_most() { trap '' XFSZ && ulimit -f "$1"; } 2>/dev/null
rb_keep() {
command -v tee >/dev/null 2>&1 && mkfifo "$RB_M.1" "$RB_M.2" 2>/dev/null || return
exec 5<>"$RB_M.1" 6<"$RB_M.1" 7>"$RB_M.1" 5>&-
exec 5<>"$RB_M.2" 8<"$RB_M.2" 9>"$RB_M.2" 5>&-
( trap '' HUP INT PIPE; rb_most "$1"; exec tee "$RB_M.out" <&6 2>/dev/null 6<&- 7>&- 8<&- 9>&- ) &
( trap '' HUP INT PIPE; rb_most "$1"; exec tee "$RB_M.err" <&8 >&2 2>/dev/null 6<&- 7>&- 8<&- 9>&- ) &
exec 6<&- 8<&-
}
