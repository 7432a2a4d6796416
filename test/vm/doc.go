// Package vm tests the packages of "make packages" where they run: on a kernel that loses power, under kubeadm and a
// kubelet, and on arm64. "make vm" runs it.
//
// The guests are Debian systems under QEMU's software emulation. They reach only each other, and the test reaches them
// through ports of the loopback interface. The first run builds their image, which stays in the user's cache directory.
//
// A power cut kills QEMU, which discards the guest's page cache. It does not model a disk that loses or reorders the
// writes in its own cache.
package vm
