#: varies
cluster
