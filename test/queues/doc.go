// Package queues tests queues and their workers.
package queues
