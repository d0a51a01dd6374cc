# shellcheck shell=sh disable=SC2154,SC2016,SC2094
# post PATH: sends the file `request` to Docker's API.
post() {
  : > "$back"/answer
  {
    printf 'POST %s HTTP/1.0\r\nContent-Type: application/json\r\n' "$1"
    printf 'Content-Length: %d\r\n\r\n' "$(wc -c < "$back"/request)"
    cat "$back"/request
    until [ -s "$back"/answer ]; do sleep 1; done
  } | { docker system dial-stdio || :; echo; } >> "$back"/answer
  grep '^HTTP/1.. 201' "$back"/answer || { cat "$back"/answer; false; }
}
