#: portable
#: needs kafka
dev
