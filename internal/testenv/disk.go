package testenv

import (
	"fmt"
	"os/exec"
	"testing"
)

// MountDisk mounts a tmpfs of a limited size on dir until the test ends. It fails without the right to mount.
func MountDisk(t testing.TB, dir string, sizeMiB int) error {
	out, err := exec.Command("mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%dm", sizeMiB), "none", dir).CombinedOutput()
	if err != nil {
		return fmt.Errorf("cannot mount a small disk: %w: %s", err, out)
	}
	t.Cleanup(func() {
		if out, err := exec.Command("umount", "--lazy", dir).CombinedOutput(); err != nil {
			t.Errorf("unmount %s: %v: %s", dir, err, out)
		}
	})
	return nil
}
