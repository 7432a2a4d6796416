// Package releases tests folders of configuration: apply, sync, polls, the reports of machines, releases and their rollouts.
package releases
