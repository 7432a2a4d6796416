// Package locks tests locks, semaphores and elections. It also tests how lock, work, register, sync and watch supervise
// their child processes.
package locks
