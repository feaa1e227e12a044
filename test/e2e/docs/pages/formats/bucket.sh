checkout
rm tiering/manifest/testdata/*.hex
inline 'go test ./tiering/manifest -rewrite'
diff -r tiering/manifest/testdata "$REPO/tiering/manifest/testdata"
