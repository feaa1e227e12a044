package restore

// began collects when transactions began, from extents with the highest epoch first. Several
// leaders may name one offset, if what the older one wrote there was replaced: the newest is right.
func began(extents []extent) map[TransactionStart]int64 {
	all := map[TransactionStart]int64{}
	for i := range extents {
		for _, o := range extents[i].Open {
			at := TransactionStart{o.ProducerID, o.FirstOffset}
			if _, ok := all[at]; !ok {
				all[at] = o.Began
			}
		}
	}
	return all
}
