package durable

// A Volume describes where a file is stored. Only Linux tells; elsewhere, all files have the zero value.
type Volume struct {
	// A file can be linked or moved only to a Volume with an equal value.
	mount, device uint64

	Protection Protection
}

// Protection says how well the content of a Volume is protected from someone who has the disks. Higher is better.
type Protection int

// The levels of protection.
const (
	Plain Protection = iota
	Encrypted
	InMemory
)
