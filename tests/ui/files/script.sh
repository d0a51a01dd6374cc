echo '{{ not_an_expression }}'
