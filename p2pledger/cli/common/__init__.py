"""What all commands share: options, value parsers, output, connections and exit statuses."""
