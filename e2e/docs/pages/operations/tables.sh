#: portable
#: varies
dev
flights
for _ in 1 2 3; do
  tidewater table query topics.flights # commits
  tidewater consume flights --from earliest --count 1 | cut -f 3 | tidewater produce flights
done
tidewater verify flights

#: before table clean
age tidewater-data/bucket/tidewater/default/*/warehouse '2 hours'

#: after table clean
tidewater verify flights
