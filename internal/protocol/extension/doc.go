// Package extension defines what kvorum adds to etcd's protocol outside its own services: headers, trailers, additional
// fields in etcd's messages, and the layout of login tokens.
package extension
