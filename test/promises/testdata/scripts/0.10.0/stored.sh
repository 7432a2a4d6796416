version=0.10.0
. "$TESTDATA/samples/read.sh"
