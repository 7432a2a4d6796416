//go:build !linux

package archive

// asOwner just calls function. Switching to the permissions of a file's owner is implemented only on Linux.
func asOwner(_ string, function func() error) error { return function() }
