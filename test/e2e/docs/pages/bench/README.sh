checkout

#: end
prints '^BenchmarkTranslate' inline 'go test ./iceberg/translate -run X -bench Translate -cpu 1' -benchtime 1x
