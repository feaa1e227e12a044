#: portable
#: needs kafka
dev
inline 'kafka-configs.sh --alter --entity-type groups --entity-name G --add-config …' G=billing …=consumer.session.timeout.ms=50000 "${kafka[@]}"
prints 'timeout.ms=50000' kafka-configs.sh "${kafka[@]}" --describe --entity-type groups --entity-name billing
