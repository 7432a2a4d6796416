//go:build !linux

package folder

import "os"

const canSyncFiles = false

// syncFiles does nothing where files can only be synced one by one. A crash of the machine can then undo a rename,
// which the next comparison with the store repairs.
func syncFiles(*os.Root) error { return nil }
