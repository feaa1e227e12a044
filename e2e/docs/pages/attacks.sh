checkout
name=$(go test ./broker/journal -list '^Test' | sed -n 1p)
prints "^--- PASS: $name" inline 'go test ./broker/journal -run TestName' "TestName=^$name$" -v
