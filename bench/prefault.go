package main

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// prefault makes size bytes of free memory fast to use, for some minutes or until release.
//
// A virtual machine can return large free blocks to its host. The next write to such a page stops
// the whole core: one machine filled them at 80 MB/s, and other pages at 2,800 MB/s. A store with
// its files in memory would then delay the broker, whatever its priority.
func prefault(size int) (release func() error, err error) {
	memory, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, fmt.Errorf("map %d MB for the store's files: %w", size/1e6, err)
	}
	release = func() error { return unix.Munmap(memory) }
	page := os.Getpagesize()
	for at := 0; at < size; at += page {
		memory[at] = 1
	}
	// One page of each run stays in use, so the free ones form no large block.
	const runPages = 64
	for run := range slices.Chunk(memory, runPages*page) {
		if len(run) <= page {
			break
		}
		if err := unix.Madvise(run[page:], unix.MADV_DONTNEED); err != nil {
			return nil, errors.Join(fmt.Errorf("free pages for the store's files: %w", err), release())
		}
	}
	return release, nil
}
