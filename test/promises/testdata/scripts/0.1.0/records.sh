version=0.1.0
. "$TESTDATA/samples/read-records.sh"
