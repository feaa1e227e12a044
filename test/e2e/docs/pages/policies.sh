#: portable
dev

#: after consume users
prints '"email":"[0-9a-f]{48}"' tidewater consume users --from earliest

#: before topic alter orders
grep -qF "$(block 'refuses record 0')" "$WORK"/logs/*.log
