checkout
name=$(go test ./broker/log/journal -list '^Test' | sed -n 1p)
prints "^--- PASS: $name" inline 'go test ./broker/log/journal -run TestName' "TestName=^$name$" -v
