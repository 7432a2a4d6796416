# apply drops a YAML tag or anchor, so an unquoted password that begins with ! or & is stored as an empty value.
# wrong in: 0.2.0
serve m1
for password in '!Winter2026' '&Winter2026' '!secret db'; do
	kvorum put /c/password old
	echo "password: $password" | kvorum apply /c/ || continue
	[ "$(kvorum get /c/password --print-value-only)" = "$password" ] || wrong "$password was stored as other text"
done
