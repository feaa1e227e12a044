# The release reads the commit from Git.
clone
ln -s "$REPO/.git" .

#: end
cd dist
prints '\.deb: OK' inline 'sha256sum --check --ignore-missing SHA256SUMS'
groupadd -f tidewater
install -m 600 /dev/null key
inline 'chgrp tidewater FILE' FILE=key
inline 'chmod 640 FILE' FILE=key
prints '^tidewater 640$' stat -c '%G %a' key
