version=0.9.0
. "$TESTDATA/samples/read.sh"
