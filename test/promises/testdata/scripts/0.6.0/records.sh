version=0.6.0
. "$TESTDATA/samples/read-records.sh"
