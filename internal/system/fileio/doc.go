// Package fileio locks files, and reads and writes large files efficiently.
package fileio
