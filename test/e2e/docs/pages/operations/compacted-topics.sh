#: portable
dev
