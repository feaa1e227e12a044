#: needs kafka
#: portable
#: retry cluster status
dev
tidewater topic create orders --tiered
