checkout
prints '^--- PASS' inline 'go test ./broker -run NAME' NAME=TestLockedDirectoryIsRefusedByName -v
