package host

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
)

// Kernel returns an identifier of the running kernel, which all containers of a host share, or "" if there is none.
func Kernel() string {
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(bootID)
	return hex.EncodeToString(sum[:8])
}
