#: portable
#: needs kafka
dev
alter=("${kafka[@]}" --alter --add-config)
inline 'kafka-configs.sh --entity-type groups' --entity-name billing "${alter[@]}" consumer.session.timeout.ms=50000
inline 'kafka-configs.sh --entity-type brokers' --entity-name 1 "${alter[@]}" message.max.bytes=2000000
inline 'kafka-configs.sh --entity-type brokers --entity-default' "${alter[@]}" log.retention.ms=7200000
