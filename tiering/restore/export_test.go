package restore

// FillDisk makes the workspace behave as if its disk had no room for batches.
func (w *Workspace) FillDisk() error {
	err := w.create()
	w.batchBytesMax = 0
	return err
}
