// Package fileio locks files, limits input, and reads and writes large files efficiently.
package fileio
