// Package kubernetes starts the pods of manifests as processes: those that kubeadm writes
// for etcd, and those in deploy/kubernetes and deploy/helm. In the campaign tier, it also runs a real
// kube-apiserver. BenchmarkCacheFill compares how fast one reads all objects from kvorum and from etcd.
package kubernetes
