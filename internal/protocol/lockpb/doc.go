// Package lockpb contains the messages of the service Lock, which etcd's API module does
// not contain. They have the names and field numbers that etcd's clients use.
package lockpb
