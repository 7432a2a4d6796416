//go:build !invariants

package mvcc

// invariants enables checks that are slower than the code that they check.
const invariants = false
