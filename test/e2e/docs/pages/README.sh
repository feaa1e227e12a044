#: quick
#: portable
clone
