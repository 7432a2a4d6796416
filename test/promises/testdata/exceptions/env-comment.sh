# apply stores the comment of an .env line as part of the value.
# wrong in: 0.2.0
serve m1
printf 'A= # none\nB=5\t# seconds\n' >c.env
kvorum apply c.env /c/
[ "$(kvorum get /c/A --print-value-only)$(kvorum get /c/B --print-value-only)" = 5 ] || wrong "a comment was stored"
