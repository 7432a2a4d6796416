// Package services tests service discovery by HTTP, DNS and Consul's API, and the heartbeats of large fleets. In the campaign
// tier, it also tries other programs as clients, and measures the goals.
package services
