"""The tables of the source database, and the changes that the test makes to them."""

# A text that does not compress, so that PostgreSQL stores it outside its row (TOAST).
LARGE = "(SELECT string_agg(md5(id || ':' || n), '') FROM generate_series(1, 400) n)"

SCHEMA = f"""
CREATE TYPE mood AS ENUM ('calm', 'rough');
CREATE TABLE types (id uuid PRIMARY KEY, small smallint, medium integer, big bigint, single real, wide double precision, flag boolean,
    words text, bytes bytea, day date, hour time, local timestamp, moment timestamptz, coarse timestamp(3), amount numeric(12, 2),
    exact numeric, document jsonb, sea mood, numbers integer[], names text[]);
INSERT INTO types VALUES
    ('00000000-0000-0000-0000-000000000001', -32768, 2147483647, 9007199254740993, 1.5, 0.1, true, 'grüß "dich"', '\\x00ff',
     '2026-12-24', '23:59:59.999999', '1969-12-31 23:59:59.999999', '2026-01-02 03:04:05.678901+01', '2026-01-02 03:04:05.678',
     -1234567890.12, 1234567890123456789012345678901234567890.00000000005, '{{"a": [1, null]}}', 'rough', '{{1,NULL,3}}', '{{a,""}}');
INSERT INTO types (id) VALUES ('00000000-0000-0000-0000-000000000002');

CREATE TABLE large (id integer PRIMARY KEY, n integer, words text, bytes bytea, document jsonb, names text[], numbers integer[]);
CREATE TABLE large_full (LIKE large INCLUDING ALL);
ALTER TABLE large_full REPLICA IDENTITY FULL;
INSERT INTO large SELECT id, 0, {LARGE}, convert_to({LARGE}, 'UTF8'), to_jsonb({LARGE}), ARRAY[{LARGE}],
    (SELECT array_agg(hashint4(id + n)) FROM generate_series(1, 1500) n) FROM generate_series(1, 20) id;
INSERT INTO large_full SELECT * FROM large;

CREATE TABLE pairs (shop text, id integer, n integer, PRIMARY KEY (shop, id));
INSERT INTO pairs SELECT 'shop ' || id % 3, id, 0 FROM generate_series(1, 60) id;
CREATE TABLE emptied (id integer PRIMARY KEY, n integer);
CREATE TABLE altered (id integer PRIMARY KEY, n integer, old_name text);
INSERT INTO emptied SELECT id, 0 FROM generate_series(1, 60) id;
INSERT INTO altered SELECT id, 0, 'name ' || id FROM generate_series(1, 30) id;
"""

# Each step runs after a kill, and the next kill follows it at once. So Connect sends some of the changes twice.
STEPS = [
    """
    UPDATE types SET small = 7, exact = 0.5;
    INSERT INTO types (id, exact, numbers) VALUES ('ffffffff-0000-0000-0000-000000000003', -100, '{}');
    UPDATE large SET n = 1;
    UPDATE large_full SET n = 1;
    DELETE FROM pairs WHERE id % 5 = 0;
    UPDATE pairs SET id = id + 100 WHERE id % 5 = 1;
    UPDATE emptied SET n = 1;
    TRUNCATE emptied;
    INSERT INTO emptied SELECT id, 2 FROM generate_series(50, 70) id;
    """,
    """
    UPDATE large SET id = id + 100 WHERE id % 4 = 0;
    UPDATE large_full SET id = id + 100 WHERE id % 4 = 0;
    UPDATE large SET n = 2 WHERE id % 2 = 0;
    UPDATE large SET words = NULL WHERE id = 1;
    INSERT INTO pairs SELECT 'shop ' || id % 3, id, 1 FROM generate_series(5, 30, 5) id;
    ALTER TABLE altered ALTER COLUMN id TYPE bigint;
    UPDATE altered SET n = 1;
    DELETE FROM altered WHERE id % 3 = 0;
    """,
    """
    DELETE FROM types WHERE id = '00000000-0000-0000-0000-000000000002';
    UPDATE pairs SET id = id - 100 WHERE id > 130;
    TRUNCATE emptied;
    INSERT INTO emptied SELECT id, 3 FROM generate_series(1, 10) id;
    ALTER TABLE altered ADD COLUMN day date;
    ALTER TABLE altered RENAME COLUMN old_name TO new_name;
    UPDATE altered SET day = '2026-01-01', n = 2 WHERE id % 2 = 0;
    """,
]
