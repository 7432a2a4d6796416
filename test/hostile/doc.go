// Package hostile attacks servers that it starts itself: with crafted bytes on
// the client and the peer port, and with requests that are cheap to send and
// costly to serve. While an attack runs, a well-behaved client writes, reads and
// watches. After each attack:
//
//   - the processes are alive,
//   - no request of the well-behaved client took longer than the attack explains,
//   - the servers' memory has not grown beyond a bound,
//   - all data is there, also after the processes were killed and started again.
//
// The limits of latency need an idle machine, so the attacks run only in the campaign tier. The test flag -server attacks
// another build.
package hostile
