#: portable
#: varies
dev
flights
for _ in 1 2 3; do
  tidewater sql 'select count(*) from flights' # commits
  tidewater consume flights --from earliest --count 1 | tidewater produce flights
done
tidewater verify flights

#: before table clean
age tidewater-data/bucket/tidewater/default/*/warehouse '2 hours'

#: after table clean
tidewater verify flights

#: end
# The bucket loses the tail objects with the newest records, which the table has.
tidewater topic create orders -p 1 --tiered -c tidewater.iceberg.mode=key_value
fill orders 3
tidewater verify orders
find tidewater-data/bucket -type f -path '*/tail/*' >early
fill orders 3
tidewater verify orders
stop
find tidewater-data/bucket -type f -path '*/tail/*' | grep -vxFf early | xargs rm
background store tidewater s3 --data-dir tidewater-data/bucket
export TIDEWATER_BUCKET='s3://tidewater?endpoint=http://127.0.0.1:9000'
export TIDEWATER_BUCKET_ACCESS_KEY=tidewater TIDEWATER_BUCKET_SECRET_KEY=tidewater
eventually tidewater restore --take-over --data-dir restored
dev --data-dir restored
fill orders 5
eventually shown 'is stopped: the log has lost' tidewater cluster status
inline 'tidewater table resolve topics.orders accept'
prints '8 records, 8 rows' tidewater verify orders
