// Package followpb contains the service with which clients control a cluster that follows
// another one.
package followpb
