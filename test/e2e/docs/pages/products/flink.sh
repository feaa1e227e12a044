#: run-by products
