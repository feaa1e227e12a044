import os

from pyiceberg.catalog import load_catalog

catalog = load_catalog("tidewater", type="rest", uri=os.getenv("CATALOG", "http://127.0.0.1:8181"))
orders = catalog.load_table("topics.orders").scan(selected_fields=("id", "amount")).to_pandas()
print(orders)
print("revenue", orders["amount"].sum())
