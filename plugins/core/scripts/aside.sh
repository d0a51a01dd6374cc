# Moves each path aside, and says where.
for path; do
  while [ "$path" != "${path%/}" ]; do path=${path%/}; done
  [ -e "$path" ] || [ -h "$path" ] || continue
  aside=$path.undone-$(date +%Y%m%d-%H%M%S)
  while [ -e "$aside" ] || [ -h "$aside" ]; do aside=$aside+; done
  mv "$path" "$aside"
  echo "note: $path was moved aside to $aside"
done
