// Package commandpb contains the requests of those commands of package state
// for which etcd has no message of its own.
package commandpb
