package bootstrap

import (
	"os"
	"path/filepath"
	"testing"
)

func TestReserve_IsForAStartOnAFullDisk(t *testing.T) {
	d := DataDir{Path: t.TempDir()}
	exists := func() bool {
		info, err := os.Stat(filepath.Join(d.Path, reserveName))
		return err == nil && info.Size() == reserveBytes
	}
	d.adjustReserve(1 << 30)
	if !exists() {
		t.Skip("the file system has no fallocate")
	}
	if err := d.checkFree(d.Path); err != nil {
		t.Errorf("a directory with nothing else: %v", err)
	}
	d.adjustReserve(reserveBytes)
	if !exists() {
		t.Error("the reserve was used although there is space")
	}
	d.adjustReserve(0)
	if exists() {
		t.Error("the reserve was not used")
	}
	d.adjustReserve(reserveBytes)
	if exists() {
		t.Error("the reserve takes the last space")
	}
}
