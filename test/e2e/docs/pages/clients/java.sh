#: run-by examples-test
