#: portable
#: quick
#: varies
#: retry tidewater audit
printf '%s\n' admin:secret alice:secret billing:secret auditor:secret >users
echo secret >password
dev --kafka-security SASL_PLAINTEXT --sasl-users-file users --authorization --super-users User:admin,User:alice
export TIDEWATER_USER=admin TIDEWATER_PASSWORD_FILE=password

# submit PAGE FIELD...: sends the form of a page of the console, as a browser does.
submit() {
  local browser=(curl -sf --cookie cookies --cookie-jar cookies "http://127.0.0.1:9644/$1") token
  token=$("${browser[@]}" | sed -n 's/.*name="token" value="\([^"]*\)".*/\1/p' | tail -n 1)
  "${browser[@]}" --data-urlencode "token=$token" "${@:2}"
}

tidewater topic create orders -p 6 -r 1
submit login -d user=alice -d password=secret
submit topics/orders/settings -d property=retention.ms -d value=-1
tidewater topic delete orders --user billing && false

#: before acl allow
tidewater audit --user auditor && false

#: after acl allow
prints 'User:admin .* acl\.create ' tidewater audit --user auditor
