# Its snapshots and backups have the key "state" (cf9754a6).
version=0.8.0
. "$TESTDATA/samples/read.sh"
