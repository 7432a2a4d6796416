//go:build !linux

package peer

import "os"

// startWriteBack does nothing: only Linux can start to write a file without waiting.
func startWriteBack(*os.File) {}
