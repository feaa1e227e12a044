"""The records that compare.py sends. Each input is a list of parts, and each part a list of JSON texts. The table commits after
each part, so it must choose its columns before it has seen the later ones."""
import datetime as dt
import glob
import json
import random
import tarfile
import uuid


def generated(seed):
    """Records of one random type, with the forms of times and numbers that common programs write."""
    rand = random.Random(seed)

    def moment():
        return dt.datetime(2026, 3, 5) + dt.timedelta(seconds=rand.uniform(-2e5, 2e5))

    def zoned():
        return moment().replace(tzinfo=dt.timezone(dt.timedelta(minutes=rand.choice([0, 120, -330]))))

    # Each function returns a JSON text. late is true after the first part.
    scalars = {
        "flag": lambda late: rand.choice(["true", "false"]),
        "count": lambda late: str(rand.randrange(-1000, 1000)),
        "id": lambda late: str(rand.randrange(-2**63, 2**63)),
        "hash": lambda late: str(rand.randrange(2**64)),
        "price": lambda late: str(rand.randrange(10000) / 100 if late else rand.randrange(100)),
        "shortest": lambda late: repr(rand.random() * 10 ** rand.randrange(-20, 20)),
        "digits": lambda late: f"{rand.randrange(5000)}.{rand.randrange(10 ** rand.choice([1, 13, 20]))}",
        "text": lambda late: json.dumps(rand.choice(["", "a", 'é "😀"', "12:30", "2026-02-30", "null", "2026-03-05"])),
        "date": lambda late: moment().strftime('"%Y-%m-%d"'),
        "utc": lambda late: moment().strftime('"%Y-%m-%dT%H:%M:%SZ"'),
        "millis": lambda late: f'"{moment().isoformat(timespec="milliseconds")}Z"',
        "zoned": lambda late: f'"{zoned().isoformat()}"',
        "local": lambda late: moment().strftime('"%Y-%m-%d %H:%M:%S"'),
        "stray": lambda late: '"unknown"' if late and rand.random() < 0.1 else scalars["utc"](late),
        "mixed": lambda late: rand.choice(["1", '"one"', "true", '[1, "a"]']),
    }

    def field(depth):
        kind = rand.choice(list(scalars) + ["object", "object", "list", "list", "map"] * (depth < 3))
        if kind == "object":
            return kind, struct(depth + 1, rand.randrange(1, 6))
        if kind == "list":
            element = field(depth + 1)[1]
            return kind, lambda late: "[" + ",".join(element(late) for _ in range(rand.randrange(4))) + "]"
        if kind == "map":
            value = scalars[rand.choice(["count", "price", "flag", "utc"])]
            return kind, lambda late: "{" + ",".join(f'"{uuid.UUID(int=rand.getrandbits(128))}":{value(late)}' for _ in range(3)) + "}"
        return kind, scalars[kind]

    def struct(depth, size):
        fields = [(f"{kind}{i}", value) for i, (kind, value) in enumerate(field(depth) for _ in range(size))]
        return lambda late: "{" + ",".join(
            f'"{name}":{value(late) if rand.random() < 0.9 else "null"}' for name, value in fields if rand.random() < 0.9) + "}"

    record = struct(0, 14)
    return [[record(part > 0) for _ in range(100)] for part in range(3)]


def in_parts(values, count):
    size = -(-len(values) // count)
    return [[json.dumps(v) for v in values[i:i + size]] for i in range(0, len(values), size)]


def files(folder, package, *suffixes):
    """Returns the JSON files of an npm package whose names end in one of the suffixes, by their base names."""
    with tarfile.open(glob.glob(f"{folder}/{package}-*.tgz")[0]) as tar:
        return {m.name.split("/")[-1]: json.load(tar.extractfile(m)) for m in tar if m.name.endswith(suffixes)}


def fixed(folder):
    """Yields the name and the parts of each input that has no seed. A name with "wide" has more fields than a table has columns."""
    kinds = [{"kind": f"k{k}", f"body{k}": {f"f{i}": i for i in range(100)}} for k in range(15)]
    yield "wide_kinds", in_parts(kinds, 3) + in_parts([{"kind": "push", "ref": "main"}] * 50, 1)
    hooks = [e for hook in files(folder, "octokit-webhooks-examples", "api.github.com/index.json")["index.json"] for e in hook["examples"]]
    yield "wide_webhooks", in_parts(hooks, 1)
    yield "wide_webhooks_in_parts", in_parts(hooks, 8)
    names = ["cars", "earthquakes", "football", "movies", "ohlc", "unemployment-across-industries"]
    for name, values in files(folder, "vega-datasets", *(f"/{n}.json" for n in names)).items():
        yield name.split(".")[0].split("-")[0], in_parts(values["features"] if "features" in values else values, 2)
    world = files(folder, "world-countries", "package/countries.json", *(f"/{c}.geo.json" for c in ("and", "aut", "bel", "mlt", "nld")))
    yield "wide_countries", in_parts(world.pop("countries.json"), 1)
    yield "borders", in_parts([f for _, country in sorted(world.items()) for f in country["features"]], 2)
