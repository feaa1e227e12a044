#: run-by docker-test
