checkout
prints '^--- PASS' inline 'go test ./server -run NAME' NAME=TestLockedDirectoryIsRefusedByName -v
