version=0.8.0
. "$TESTDATA/samples/read-records.sh"
