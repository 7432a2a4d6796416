// Package services tests service discovery with real processes. In the campaign tier, it also tries other
// programs as clients, and measures the goals.
package services
