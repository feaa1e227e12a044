-- Everyday questions. The engine must answer each as DuckDB does. The rows below id 60 have ordinary values.
select 1
select 7 / 2, 7 // 2, -7 % 3, 1 / 0, 1 // 0, 0.1 + 0.2, round(2.5), 2.5e0::int, floor(log10(1000)), null
select count(*) n, sum(1), max('a') from t
select 1 from t where false
select count(*) from t where 1 = 0
select o.name, count(*) from t group by o.name order by o.name
select o.name, count(*) c from t group by all order by c desc, 1 limit 3 offset 1
from t select id, o.* where id < 3 order by all
select * exclude (kafka_partition, kafka_offset, kafka_timestamp, kafka_key, kafka_headers) from t where id < 5 order by id
select e.o.name as who, count(distinct e.s), from t as e group by who having count(*) >= 2 order by 1
select round(100.0 * count(*) filter (where ok) / count(*), 1) as pct from t
select round(100.0 * sum(case when ok then 1 else 0 end) / count(*), 2), avg(ok::int) from t
select floor(x / 10) * 10 as bucket, count(*) from t where id < 60 group by bucket order by bucket
select case when x >= 5 then 'high' when x >= 1 then 'mid' else 'low' end band, count(*) from t group by 1 order by 1
select date_trunc('hour', ts) as hour, count() from t group by hour order by hour
select strftime(ts, '%Y-%m') as month, round(avg(m), 2) from t group by month order by month
select extract('dow' from ts), date_part('hour', ts), extract(epoch from ts), date(ts) from t order by id
select time_bucket('15 minutes', ts) b, count(*) from t group by b order by b
select count(*) from t where ts > now() - interval '500 years' and d < current_date + 100000
select min(ts), max(ts), max(ts) - min(ts), date_diff('day', min(ts), max(ts)) from t
select to_timestamp(n / 1000)::date as day, hour(epoch_ms(n)), count(*) from t where id < 60 group by 1, 2 order by 1, 2
select (year(d) // 10) * 10 || 's' as decade, median(x), round(stddev(x), 3) from t where id < 60 group by decade order by decade
select percentile_cont(0.95) within group (order by x) from t where id < 60
select trim(split_part(s, ',', -1)) region, arg_max(s, id) from t group by region order by region
select g, count(*) from t, unnest(tags) as u(g) group by g order by 2 desc, g
select i.sku, sum(u.i.qty) from t cross join unnest(t.items) u(i) where id < 60 group by all order by all
select distinct unnest(tags) tag from t order by tag
select tags, count(*) from t group by tags order by min(id)
select id, len(items), items[1].sku, items->>'$[0].sku', 'a' in tags from t where tags is not null order by id
select j->>'a' = 'x' from t where id < 60 order by id
select sum(try_cast(j->>'$.o.a' as int)) from t where id < 60
select m * 2 as twice, twice + 1 from t where twice > 2 order by -twice, id
select m % 2 as m, count(*) from t group by m order by 1, 2
select -m as m from t order by m, id
select -m as m from t order by m + 0, id
select ok, sum(m) as m from t group by ok having m > 10 and sum(m) > 10 order by sum(m)
select lower(s) as s, count(*) from t group by 1 having count(*) > 1 order by s
select o.k as v, sum(m) / nullif(count(*), 0) as mean from t group by 1 order by abs(mean) desc, v
select id from t where kafka_key::varchar = 'k' or contains(lower(s), 'ab') order by id
select id from t where (id + 16777216)::float = 16777216e0 or n::float = 2147483648e0 order by id
select date_diff('hour', d, '2026-02-01 10:00:00'), ts + interval '2' hour from t where id < 60 order by id
select 'all' as k, count(*) from t where false group by all
select 'all' as k, count(*) from t where false group by 1
select 1 from t group by all
select u.m, -m as n from t u order by u.n, id
select count(*), count(null), count(distinct 1) from t having count(*) > 1
select nullif(s, ''), coalesce(tags, []), n in ('1', 2), d between '2026-01-01' and '2026-01-31 10:00:00', d = ts from t order by id
select timestamptz '2026-07-01' - interval '1 month 2 days 3 hours', timestamp '2026-07-01' - interval '1 month 2 days'
select quantile_cont((id * 12.13 - 12)::decimal(9,2), 0.9), quantile_cont((id * 12.13 - 12)::decimal(30,2), 0.9) from t where id < 2
select id // 3, quantile_cont(x::float, 0.9) from t where id < 60 group by 1 order by 1
select o.* from t order by id limit 5
select o.*, -id as k from t order by k
select o.* from t, unnest(tags) o(tag) order by all
select u.* from t, unnest(items) u(u) order by id, u.qty
select * exclude (n, kafka_partition, kafka_offset, kafka_timestamp, kafka_key, kafka_headers) from t, unnest(nums) u(n) where id < 9 order by id, u.n
select (o).id, o.id, o.k from t o order by id
select try_strptime('2026-11', '%Y-%m%d'), try_strptime('2026111', '%Y%m%d'), strptime('20260105T030405', '%Y%m%dT%H%M%S')
select m, count(*) c from t group by all having m > 0 and c > 1 order by 1
select id // 2, quantile_cont((id * id % 17 * 1.37e0 - 9)::float, 0.9), median((id / 7)::float) from t group by 1 order by 1
