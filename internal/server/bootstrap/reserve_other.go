//go:build !linux

package bootstrap

func (d *DataDir) useReserve() {}
