version=0.4.0
. "$TESTDATA/samples/read-records.sh"
