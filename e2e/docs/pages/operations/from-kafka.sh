#: run-by migrate-test
