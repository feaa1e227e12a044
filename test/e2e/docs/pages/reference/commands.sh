#: portable
for command in $(tidewater __complete '' 2>/dev/null | grep -v '^:' | cut -f 1); do
  prints '^Usage:' inline 'tidewater COMMAND --help' "COMMAND=$command"
done
