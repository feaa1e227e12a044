//go:build !race

package partition

// raceDetector says that the race detector is on, which takes ten times the time and memory.
const raceDetector = false
