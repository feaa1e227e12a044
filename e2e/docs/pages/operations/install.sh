# The release reads the commit from Git.
clone
ln -s "$REPO/.git" .
