# Stores the cache file that each client writes for a release of a folder.
. "$TESTDATA/samples/common.sh"
. "$TESTDATA/samples/followers/follow.sh"

serve m1
newest_format m1
kvorum apply - /app/ --format yaml --message first <<<'{name: grüße, db: {host: db1}}'
for language in ${LANGUAGES:-go python node java}; do
	follow $language
	await "grep -x 'uses grüße db1' $PRIVATE/$language.log && [ -s $samples/$language ]"
	finish $language
done
pack
