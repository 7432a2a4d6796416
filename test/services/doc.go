// Package services tests service discovery by HTTP, DNS and Consul's API, the heartbeats of large fleets, and the example
// service in Python, Node and Java. In the campaign tier, it also tries other programs as clients, and measures the goals.
package services
