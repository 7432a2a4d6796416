//go:build !unix

package tty

import "os"

// isForegroundJob is false, because these systems do not tell a typed command from one of a script.
func isForegroundJob(*os.File) bool { return false }
