version=0.5.0
. "$TESTDATA/samples/read.sh"
