shop/web:
  ports:
    '[0]':
      security:
        requests:
          deny:
          - condition:
              All:
              - attribute: HEADER
                header_or_claim_path:
                - :method
                match_type: regex
                match_value: (?i:POST)
              - AnyOf:
                - attribute: PATH
                  match_type: regex
                  match_value: (?:[/\\]|%2[fF]|%5[cC])+(?:a|(?i:%61))(?:d|(?i:%64))(?:m|(?i:%6d))(?:i|(?i:%69))(?:n|(?i:%6e))(?:[/\\]|%2[fF]|%5[cC])+[^?#]*
                - attribute: PATH
                  match_type: regex
                  match_value: '[^?#]*(?:[/\\]|%2[fF]|%5[cC])(?:\.|%2[eE]){1,2}(?:(?:(?:[/\\]|%2[fF]|%5[cC])|;)[^?#]*)?'
            name: shop/web
