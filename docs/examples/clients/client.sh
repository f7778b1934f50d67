#!/bin/sh
# A client in shell, with curl and jq.
# It reads one JSON operation per line from stdin, and writes one JSON result per line to stdout.
while read -r op; do
  url=$(echo "$op" | jq -r '"http://\(.address)/kv/\(.key)"')
  if [ "$(echo "$op" | jq -r .f)" = write ]; then
    body=$(echo "$op" | jq -c '{value}')
    curl -sf -m 1 -X PUT -d "$body" "$url" > /dev/null && result='type: "ok", value' || result='type: "info"'
  else
    reply=$(curl -s -m 1 "$url") && result="type: \"ok\", value: ($reply).value" || result='type: "fail"'
  fi
  echo "$op" | jq -c "{id, $result}"
done
