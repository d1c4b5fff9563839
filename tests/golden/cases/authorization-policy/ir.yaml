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
                  match_value: (?i:(?:(?:(?:;|%3[bB])[!"$-.0->@-~]*)?(?:[/\\]|%2[fF]|%5[cC]))+(?:a|%41|%61)(?:d|%44|%64)(?:m|%4d|%6d)(?:i|%49|%69)(?:n|%4e|%6e)(?:(?:(?:;|%3[bB])[!"$-.0->@-~]*)?(?:[/\\]|%2[fF]|%5[cC]))+[^?#]*)
                - attribute: PATH
                  match_type: regex
                  match_value: '[^?#]*(?:[/\\]|%2[fF]|%5[cC])(?:\.|%2[eE]){1,2}(?:(?:(?:[/\\]|%2[fF]|%5[cC])|(?:;|%3[bB]))[^?#]*)?'
            name: shop/web
