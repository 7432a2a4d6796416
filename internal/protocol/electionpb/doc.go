// Package electionpb contains the messages of the service Election, which etcd's API module does
// not contain. They have the names and field numbers that etcd's clients use.
package electionpb
