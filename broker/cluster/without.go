package cluster

// Without returns the view of a snapshot without some of its topics. They count as deleted topics
// whose objects and tables stay, so that groups forget their offsets and nothing else is removed.
func (v *View) Without(drop func(*Topic) bool) *View {
	s := stateOf(*v)
	s.shared = allTables // v stays as it is
	for _, t := range v.Topics() {
		if drop(t) {
			s.dropMirror(t.ID)
			s.putTopic(t.ID, nil)
			deletionTable.put(s, t.ID, &Deletion{Topic: t.ID, Name: t.Name, Partitions: int32(len(t.Partitions)), KeepObjects: true, KeepTable: true})
		}
	}
	return s.View()
}
