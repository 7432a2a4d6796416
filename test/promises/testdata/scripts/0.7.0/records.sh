version=0.7.0
. "$TESTDATA/samples/read-records.sh"
