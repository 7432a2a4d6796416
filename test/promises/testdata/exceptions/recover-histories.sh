# recover chooses between an emptied member and its former self, although they have nothing in common.
# wrong in: 0.4.0
serve m1
kvorum put a 1
finish m1
mv "$PRIVATE/m1" "$PRIVATE/former"
serve m1
finish m1
! kvorum recover "$PRIVATE/m1" "$PRIVATE/former" || wrong "one of two histories is called complete"
