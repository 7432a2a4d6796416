version=0.2.0
. "$TESTDATA/samples/read-records.sh"
