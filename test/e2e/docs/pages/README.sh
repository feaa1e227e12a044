#: quick
#: portable
#: varies verify flights
clone
